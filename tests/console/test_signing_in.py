"""Getting in, staying in, and getting out."""

from __future__ import annotations

import json
import re

from tests.console.conftest import NAME, sign_in
from tests.kit.clients.issuer import running_issuer


def test_a_wrong_secret_is_said_and_leaves_what_was_typed(stranger, console):
    """Whoever mistyped must not start from nothing, nor guess what went wrong."""
    sign_in(stranger, console, secret_key="wrong")
    stranger.get_by_role("alert").get_by_text("Incorrect access key or secret key.").wait_for()
    assert stranger.get_by_label("Access key").input_value() == console.access_key


def test_a_link_from_a_colleague_leads_there_after_signing_in(stranger, console, bucket, s3):
    """Back, reload and sent links work only when the address says everything."""
    s3.put_object(Bucket=bucket, Key="2026/report.txt", Body=b"x")
    stranger.goto(f"{console.console_url}#/browse/{bucket}/2026/")
    sign_in(stranger, console)
    stranger.get_by_role("link", name="report.txt").click()
    stranger.get_by_role("heading", name="report.txt").wait_for()
    stranger.go_back()
    stranger.get_by_role("heading", name="2026").wait_for()


def test_navigation_right_after_sign_in_is_not_lost(stranger, console, bucket):
    """The URL changes after the frame renders, but before its effects subscribe to the router."""
    stranger.goto(console.console_url)
    stranger.evaluate(
        """hash => new MutationObserver((_, observer) => {
            if (!document.querySelector("nav")) return;
            observer.disconnect();
            location.hash = hash;
            dispatchEvent(new HashChangeEvent("hashchange"));
        }).observe(document.body, { childList: true, subtree: true })""",
        f"#/browse/{bucket}",
    )
    sign_in(stranger, console)
    stranger.get_by_role("heading", name=bucket).wait_for()


def test_a_name_on_plain_http_is_enough(stranger, console, bucket):
    """Labs have no certificates: there browsers lack half of what pages take for granted, the clipboard among it."""
    address = console.console_url.replace("127.0.0.1", NAME)
    stranger.goto(f"{address}#/browse/{bucket}")
    stranger.get_by_text("This connection is not encrypted.").wait_for()
    sign_in(stranger, console)
    stranger.get_by_role("button", name="Create folder").wait_for()
    assert stranger.evaluate("isSecureContext") is False


def test_the_browser_keeps_no_secret(page, console, go, bucket):
    """Consoles that kept keys in the page's storage lost them to a preview."""
    go(f"browse/{bucket}").get_by_role("button", name="Create folder").wait_for()
    kept = page.evaluate(
        "JSON.stringify([{...localStorage}, {...sessionStorage}, document.cookie])"
    )
    assert console.secret_key not in kept
    assert json.loads(kept)[1:] == [{}, ""]


def test_a_session_that_ends_asks_and_goes_on(stranger, console, bucket):
    """A night over a half-done page must not cost what was done on it."""
    sign_in(stranger, console)
    stranger.goto(f"{console.console_url}#/browse/{bucket}")
    stranger.get_by_role("button", name="Create folder").wait_for()
    stranger.get_by_role("searchbox").fill("x")
    stranger.get_by_text("No names start with").wait_for()
    stranger.context.clear_cookies()
    # Not by typing: whatever else the page asks for may open the dialog first, which then has the keyboard.
    stranger.evaluate("location.hash = location.hash.replace('find=x', 'find=y')")
    dialog = stranger.get_by_role("dialog", name="Your session has expired")
    dialog.wait_for()
    sign_in(stranger, console)
    dialog.wait_for(state="hidden")
    stranger.get_by_text(re.compile("No names start with .*y")).wait_for()
    assert stranger.get_by_role("searchbox").input_value() == "y"


def test_signing_out_leaves_nothing_open(stranger, console):
    """The next one at the machine must not go on where the last one was."""
    sign_in(stranger, console)
    stranger.get_by_role("button", name="Account root").click()
    stranger.get_by_role("menuitem", name="Sign out").click()
    stranger.get_by_label("Secret key").wait_for()
    stranger.reload()
    stranger.get_by_label("Secret key").wait_for()


def test_an_issuer_lets_people_in_and_keys_stay_beside_it(stranger, console, bucket):
    """Cookies of a visit that came from another site behave unlike others; and who is refused there must find the keys here."""
    iam = console.client("iam")
    with running_issuer() as issuer:
        tag = {"Key": "console", "Value": "Example"}
        named = {"Url": issuer.url, "ClientIDList": ["objstore"], "Tags": [tag]}
        provider = iam.create_open_id_connect_provider(**named)["OpenIDConnectProviderArn"]
        trust = {"Effect": "Allow", "Principal": {"Federated": provider}}
        document = {"Statement": {**trust, "Action": "sts:AssumeRoleWithWebIdentity"}}
        iam.create_role(RoleName="staff", AssumeRolePolicyDocument=json.dumps(document))
        reads = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"
        iam.attach_role_policy(RoleName="staff", PolicyArn=reads)
        stranger.goto(f"{console.console_url}#/browse/{bucket}")
        stranger.get_by_role("link", name="Sign in with Example").click()
        stranger.get_by_role("heading", name=bucket).wait_for()
        stranger.get_by_role("button", name="Account staff/Ann-B").click()
        stranger.get_by_role("menuitem", name="Sign out").click()
        stranger.get_by_role("link", name="Sign in with Example").wait_for()
        issuer.refuses = True
        stranger.get_by_role("link", name="Sign in with Example").click()
        stranger.get_by_role("alert").get_by_text(
            "The identity provider denied the sign-in."
        ).wait_for()
    stranger.goto(console.console_url)  # the issuer is down now
    stranger.get_by_role("link", name="Sign in with Example").wait_for()
    sign_in(stranger, console)
    stranger.get_by_role("button", name="Account root").wait_for()
    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=provider)
