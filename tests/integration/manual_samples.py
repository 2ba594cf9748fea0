"""Compare the output that the manual shows with what the commands print, apart from numbers and IDs."""

import re

from tests.manual.pages import DOCS

SAMPLE = re.compile(r'```text title="cloudless ([^"]+)"\n(.*?)```', re.DOTALL)
REQUESTS_GUIDE = DOCS / "guides/requests.md"
"""Its samples need a proxy and traffic, so they have their own test."""


def normalize(text):
    text = re.sub(r"\b(web|db)-[a-z0-9]{8}\b|\b[0-9a-f]{8,}\b|\S*\d\S*( [kMG]?i?B\b)?", "#", text)
    return [" ".join(line.split()) for line in text.splitlines() if line.strip() not in ("", "…")]


def check_samples(pages, outputs):
    samples = [sample for page in pages for sample in SAMPLE.findall(page.read_text())]
    assert samples
    for command, sample in samples:
        printed = normalize(outputs[command])
        assert [line for line in normalize(sample) if line not in printed] == [], command
