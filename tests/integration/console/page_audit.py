"""Check the open page or dialog for accessibility, keyboard use, overflow and injected markup.

If CONSOLE_SCREENSHOTS names a directory, the audit also saves a screenshot for each view there.
"""

import os
import re
from pathlib import Path

import pytest

from tests.architecture.tree import ROOT

AXE = ROOT / "console/node_modules/axe-core/axe.min.js"
MARKUP = '"><img/src=x/onerror=alert(1)><marquee>'
_VIEWS = ((390, "dark"), (1366, "light"))
"""The theme does not affect the layout, so two views cover both widths and both themes."""
_IS_LOADED = """() => {
  const scope = document.querySelector('dialog[open]') ?? document.querySelector('main');
  return scope.querySelector('h1, h2') && !scope.innerText.includes('Loading');
}"""
_RUN_AXE = """async () => (await axe.run({resultTypes: ['violations'], iframes: false, preload: false})).violations
  .filter(({impact}) => ['serious', 'critical'].includes(impact))
  .map(({id, nodes}) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`)"""
_OVERFLOWS = """() => [document.documentElement, ...document.querySelectorAll('dialog[open]')]
  .some((element) => element.scrollWidth > element.clientWidth)"""
_HINTS_MATCH_OVERFLOW = """() => [...document.querySelectorAll('.listbox:not([hidden])')].every((box) =>
  box.scrollWidth > box.clientWidth === box.parentElement.querySelector('.overflow-hint').checkVisibility())"""
# The rows of a grid are selected with the arrow keys, so their links are not in the tab order.
_FIND_KEYBOARD_FAULTS = """() => {
  const scope = document.querySelector('dialog[open]') ?? document;
  const focused = document.activeElement;
  const controls = [...scope.querySelectorAll('a, button, input, select, textarea, summary, [role=slider]')]
    .filter((control) => control.checkVisibility() && !control.matches(':disabled, [role=grid] tbody *'));
  const faults = controls.filter((control) => {
    control.focus({preventScroll: true});
    return control.tabIndex < 0 || document.activeElement !== control
      || getComputedStyle(control).outlineStyle === 'none';
  });
  document.activeElement.blur();
  focused.focus({preventScroll: true});
  return faults.map((control) => `no visible keyboard focus: ${control.outerHTML.slice(0, 150)}`);
}"""


def audit(page, name):
    """Return the faults of what the page shows."""
    if not AXE.exists():
        pytest.skip("axe-core is not installed; install npm and run scripts/setup")
    page.wait_for_function(_IS_LOADED)
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    faults = []
    for width, theme in _VIEWS:
        page.set_viewport_size({"width": width, "height": 900})
        page.emulate_media(color_scheme=theme, reduced_motion="reduce")
        if directory := os.environ.get("CONSOLE_SCREENSHOTS"):
            file_name = re.sub(r"\W+", "-", f"{name} {width} {theme}")
            page.screenshot(path=Path(directory, f"{file_name}.png"), full_page=not page.get_by_role("dialog").count())
        faults += page.evaluate(_RUN_AXE)
        if page.evaluate(_OVERFLOWS):
            faults.append(f"the content is wider than {width} pixels")
        page.wait_for_function(_HINTS_MATCH_OVERFLOW)
    page.keyboard.press("Shift")
    faults += page.evaluate(_FIND_KEYBOARD_FAULTS)
    if page.locator("img, marquee").count():
        faults.append("a user's text became markup")
    faults += page.get_by_text("could not be loaded").all_inner_texts()
    return [f"{name}: {fault}" for fault in dict.fromkeys(faults)]
