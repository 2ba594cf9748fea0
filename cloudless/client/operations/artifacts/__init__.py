"""Push, list and delete images and folders.

An artifact is a tree of files, identified by the digest of their index. Agents store the files, coordinators only relay
them, and etcd records the versions and their nodes.

An image push queries the cluster for the layers (`FindImageLayers`), exports the missing layers (`layer_export`, or
`docker_save` for most of an image), and uploads them in stages (`image_upload`). It repeats the upload with the whole
image if the node no longer has a reported layer.
"""
