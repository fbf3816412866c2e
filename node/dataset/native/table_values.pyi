# The compiled classes have the interface of the pure ones.
from shoal.node.dataset.types.pure_hashes import ExpiringHash as ExpiringHash
from shoal.node.dataset.types.pure_hashes import HashValue as HashValue
from shoal.node.dataset.types.pure_sets import SetValue as SetValue
