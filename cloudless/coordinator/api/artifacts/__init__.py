"""The handlers for pushed images and folders."""
