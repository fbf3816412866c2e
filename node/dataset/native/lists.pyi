from shoal.node.dataset.types.pure_lists import ListValue as ListValue
