from tests.platforms.wine import wine

__all__ = ["wine"]
