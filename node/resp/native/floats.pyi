from shoal.node.resp.floats import format_float as format_float
