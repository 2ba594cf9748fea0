"""Only known messages of `restic check` are evidence, and the listing must agree with the reads."""

import pytest

from cloudless.adapters.restic.evidence import Evidence

PACK = "ab" * 32


@pytest.mark.parametrize(
    "message",
    [
        "a message of a future version",
        "List(data) failed: no such file or directory",
        "Load(<data/ababababab>, 9, 0) failed: not authorized to perform: kms:Decrypt",
        "Load(<data/ababababab>, 9, 0) failed: The specified bucket does not exist",
        f"pack {PACK} contains 1 errors: [partial download error: readFull: unexpected EOF]",
        f"check successful on second attempt, original error pack {PACK}: [unexpected pack id {PACK}]",
    ],
)
def test_other_messages_are_inconclusive(message):
    evidence = Evidence()
    assert (evidence.add(message), evidence) == (False, Evidence())


@pytest.mark.parametrize("order", [1, -1])
def test_a_missing_pack_needs_both_the_listing_and_a_read(order):
    messages = [f"pack {PACK}: does not exist", "Load(<data/ababababab>, 9, 0) failed: file does not exist"]
    evidence = Evidence()
    assert [evidence.add(message) and evidence.is_consistent() for message in messages[::order]] == [False, True]


@pytest.mark.parametrize("name", [PACK[:8], f"pack {PACK}"], ids=["0.18", "0.19"])
def test_a_wrong_blob_is_attributed_to_its_pack(name):
    evidence = Evidence()
    assert evidence.add(f"decrypting blob <tree/01234567> from {name} failed: ciphertext verification failed")
    assert evidence == Evidence(unreadable_packs={PACK[:8]})
