"""The setup that `test_artifacts` shares with other test modules."""

from cloudless.agent.state.artifact_files import ArtifactRef
from cloudless.core.artifacts.index_encoding import digest_of, encode_index, list_blobs, rechunk


async def give(store, tree, namespace="team", spoil=lambda chunks: chunks):
    """Hand a tree to the store; return its name, and how many bytes were asked for."""
    encoded, blobs = encode_index(tree.index), list_blobs(tree.index)
    arrival = await store.start_receiving(ArtifactRef(namespace, digest_of(encoded)), encoded)

    async def chunks():
        for chunk in spoil(list(rechunk(part for at in arrival.missing for part in tree.read(blobs[at])))):
            yield chunk

    await store.finish(arrival, chunks(), "store-1")
    return arrival.ref, arrival.size_bytes


def count_blobs(store):
    return len(list(store.files.root.glob("**/blobs/*")))
