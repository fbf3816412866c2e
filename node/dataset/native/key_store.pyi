from shoal.node.dataset.storage.key_store import KeyStore

__all__ = ["KeyStore"]
