"""The setup that `test_service` shares with other test modules."""

from cloudless.adapters.pki.server_certificates import build_root, new_key_pem, sign_host
from cloudless.core.network.certificates.issuance import DAY_MS

KEY = new_key_pem()
ROOT = build_root(KEY, 0)


def own(rig, host="*.shop.test", age_days=0, name="shop"):
    chain = sign_host(host, KEY, ROOT, KEY, rig.clock.wall_ms() - age_days * DAY_MS)
    return {"name": name, "chain": chain.pem, "private_key": KEY.decode()}
