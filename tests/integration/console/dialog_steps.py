"""Operate the console's dialogs by their visible labels."""


def click(scope, name):
    """Wait until a button is usable, and activate it with the keyboard."""
    button = scope.get_by_role("button", name=name, exact=True).first
    button.click(trial=True)
    button.press("Enter")


def submit(page, verb, fields=None):
    dialog = page.get_by_role("dialog")
    for label, value in (fields or {}).items():
        dialog.get_by_label(label, exact=True).fill(value)
    click(dialog, verb)


def wait_for_text(page, text):
    page.locator("main, dialog").get_by_text(text).first.wait_for()


def close_after(page, text):
    page.get_by_role("dialog").get_by_text(text).first.wait_for()
    page.keyboard.press("Escape")
    # The console empties the dialog and moves the focus a frame later, which would redirect the next key press.
    page.locator("dialog:empty").wait_for(state="attached")


def lose_next_response(page, method):
    """Let the next call of an RPC take effect, but fail it in the browser."""

    def drop(route):
        route.fetch()
        route.abort()

    page.route(f"**/{method}", drop, times=1)
