from shoal.node.dataset.structures.field_expiries import FieldExpiries as FieldExpiries
