from shoal.node.dataset.types.pure_sorted_sets import SortedSet as SortedSet
