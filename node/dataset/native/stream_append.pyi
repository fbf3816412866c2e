from shoal.node.dataset.types.pure_stream_append import NodeFiller as NodeFiller
