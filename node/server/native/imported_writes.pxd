from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.requests cimport Share

cdef bint run_imported(NativeDispatcher dispatcher, importing, Share* share) except -1
