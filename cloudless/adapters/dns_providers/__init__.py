"""Read and update external DNS zones. Only `process` runs in the coordinator; the other modules run in its worker."""
