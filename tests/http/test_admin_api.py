"""The admin API: one implementation behind two doors, and nobody gets through either without the rights."""

from __future__ import annotations

import json
from dataclasses import replace

from objstore.testing.raw_client import RawCall
from tests.http.conftest import HOST
from tests.kit.clients.browser import ANN, Browser
from tests.kit.clients.iam import Iam, Session
from tools.pages.admin_types import DECLARATIONS, declarations


async def signed(web, method, path, body=b""):
    """Ask on the port of S3; return status and answer."""
    answer = await web.ask(method, f"/_/api/v1/{path}", body=body)
    return answer.status, json.loads(answer.body)


def test_both_doors_lead_to_the_same(run):
    """A script that does what somebody clicked must get what he got."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        made = await browser.api(
            "POST", "iam/CreateUser", {"UserName": "eve", "Tags": [{"Key": "a", "Value": "b"}]}
        )
        assert made[0] == 200
        assert made[1]["User"]["Tags"] == [{"Key": "a", "Value": "b"}]
        asked = json.dumps({"UserName": "eve"}).encode()
        assert await signed(web, "POST", "iam/GetUser", asked) == made
        again = await signed(web, "POST", "iam/CreateUser", asked)
        assert (again[0], again[1]["code"]) == (409, "EntityAlreadyExists")
        assert await signed(web, "GET", "buckets") == await browser.api("GET", "buckets")

    run(story)


def test_nobody_gets_in_without_a_signature_that_fits(run):
    """The port is open to everybody who reaches S3."""

    async def story(web):
        call = RawCall("GET", "/_/api/v1/buckets", (), (("host", HOST),))
        answer = await web.send(call)
        assert (answer.status, json.loads(answer.body)["code"]) == (403, "AccessDenied")
        wrong = web.as_user("root-key", "another-secret-012345")
        assert (await signed(wrong, "GET", "buckets"))[1]["code"] == "SignatureDoesNotMatch"
        changed = web.signed("POST", "/_/api/v1/iam/CreateUser", body=b'{"UserName": "eve"}')
        answer = await web.send(replace(changed, body=b'{"UserName": "eva"}'))
        assert answer.status == 403

    run(story)


def test_documents_of_policies_are_texts(run):
    """AWS percent-encodes them in answers and not in requests; a page would show one and send the other."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        text = '{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}'
        policy = {"UserName": "eve", "PolicyName": "all", "PolicyDocument": text}
        await browser.api("POST", "iam/CreateUser", {"UserName": "eve"})
        assert (await browser.api("POST", "iam/PutUserPolicy", policy))[0] == 200
        asked = {"UserName": "eve", "PolicyName": "all"}
        assert (await browser.api("POST", "iam/GetUserPolicy", asked))[1]["PolicyDocument"] == text
        arn = {
            "PolicySourceArn": "arn:aws:iam::1:user/eve",
            "ActionNames": ["s3:GetObject", "iam:GetUser"],
        }
        found = (await browser.api("POST", "iam/SimulatePrincipalPolicy", arn))[1][
            "EvaluationResults"
        ]
        assert [one["EvalDecision"] for one in found] == ["allowed", "implicitDeny"]

    run(story)


def test_who_may_nothing_gets_nothing_and_is_told_what_is_missing(run):
    """Menus follow rights; who calls by hand what no menu shows must get 403 all the same."""

    async def story(web):
        root, eve = Browser(web), Browser(web)
        await root.sign_in()
        await root.api("POST", "iam/CreateUser", {"UserName": "eve"})
        key = (await root.api("POST", "iam/CreateAccessKey", {"UserName": "eve"}))[1]["AccessKey"]
        told = await eve.sign_in(
            {"access_key": key["AccessKeyId"], "secret_key": key["SecretAccessKey"]}
        )
        assert told["may"] == []
        document = (await eve.api("GET", "openapi.json"))[1]
        asked = {"bucket": "box", "key": "k"}
        for path, methods in document["paths"].items():
            for method in methods:
                is_own = (path, method) in {("/shares", "get"), ("/shares/{id}", "delete")}
                is_filtered = path in {
                    "/may",
                    "/buckets",
                    "/policy-warnings",
                    "/warehouses",
                    "/feature-level",
                }
                # test_authorization_matrix.py calls these with a real restore or service account.
                is_filtered |= path.startswith(("/restore", "/service-accounts"))
                is_filtered |= path in {"/may-iam", "/access-keys/options", "/bucket-permissions"}
                if is_own or is_filtered or path.startswith("/sts/"):
                    continue  # about himself, and what is his
                of_bucket = {"/search", "/explain", "/bucket-access", "/access-log", "/inventories"}
                of_bucket |= {"/deleted-keys"}
                query = {"bucket": "box"} if path in of_bucket else {}
                query = {"namespace": "a", "name": "b"} if path.endswith("/table") else query
                name = path.strip("/").replace("{bucket}", "box")
                body = asked if path == "/shares" and method == "post" else {}
                body = {"bucket": "box"} if path == "/lifecycle-preview" else body
                body = {"bucket": "box", "id": "a"} if path == "/inventories/run" else body
                if path.endswith("/rollback"):
                    body = {"namespace": "a", "name": "b", "snapshot": "c"}
                if method == "put" and "snapshot-schedules" in path:
                    body = {"every_seconds": 60, "keep": 1}
                status, answer = await eve.api(method.upper(), name, body or b"", **query)
                assert (status, answer.get("code")) == (403, "AccessDenied"), (path, answer)

    run(story)


def test_buckets_come_with_what_is_in_them(run):
    """People ask for it first, and elsewhere need another service for it."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        await browser.ask("PUT", "/s3/box/a", body=b"12345")
        (box, pail) = (await browser.api("GET", "buckets"))[1]["buckets"]
        assert (box["name"], box["objects"], box["bytes"], box["is_public"]) == ("box", 1, 5, False)
        assert pail["objects"] == 0
        page = (await browser.api("GET", "buckets", limit=1))[1]
        assert page["next"] == "box"
        assert (await browser.api("GET", "buckets", after="box"))[1]["buckets"] == [pail]
        status, answer = await browser.api("GET", "buckets", limit=0)
        assert (status, answer["code"]) == (400, "InvalidParameter")
        everybody = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::box/*",
        }
        policy = {"Version": "2012-10-17", "Statement": [everybody]}
        await browser.ask("PUT", "/s3/box", body=policy, query=(("policy", ""),))
        assert (await browser.api("GET", "buckets"))[1]["buckets"][0]["is_public"]
        ann = Browser(web)
        await ann.sign_in(ANN)
        assert (await ann.api("GET", "buckets"))[1]["buckets"] == []

    run(story, buckets=("box", "pail"))


def test_who_may_use_some_buckets_sees_those(run):
    """People with rights for one bucket took an empty list for a broken console, and others had to tell them its name."""

    async def story(web):
        iam = Iam(web)
        key, secret = await iam.make("eve")
        some = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::b-*"}
        document = json.dumps({"Version": "2012-10-17", "Statement": [some]})
        await iam.do("PutUserPolicy", UserName="eve", PolicyName="b", PolicyDocument=document)
        eve = Browser(web)
        await eve.sign_in({"access_key": key, "secret_key": secret})
        found = []
        for after in ("", "b-1"):
            page = (await eve.api("GET", "buckets", limit=1, after=after))[1]
            found.append(([one["name"] for one in page["buckets"]], page["next"]))
        assert found == [(["b-1"], "b-1"), (["b-2"], None)]

    run(story, buckets=("aaa", "b-1", "b-2"))


def test_a_search_sees_the_whole_folder_and_only_who_may_list_it(run):
    """Elsewhere search and order see the loaded page, and the newest object is not on it."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        for number in range(12):
            web.clock.at += 1000
            await browser.ask("PUT", f"/s3/box/f/{11 - number:02}%20Cat", body=b"x" * (number % 5))
        await browser.ask("PUT", "/s3/box/other", body=b"x" * 99)
        found = (
            await browser.api("GET", "search", bucket="box", prefix="f/", order="newest", limit=2)
        )[1]
        assert [one["key"] for one in found["objects"]] == ["f/00 Cat", "f/01 Cat"]
        assert (found["found"], found["scanned"]) == (12, 12)
        assert found["objects"][0]["key_encoded"] == "f/00%20Cat"
        largest = (
            await browser.api("GET", "search", bucket="box", prefix="f/", order="largest", limit=1)
        )[1]
        assert largest["objects"][0]["size"] == 4
        named = (await browser.api("GET", "search", bucket="box", contains="1 cAT"))[1]
        assert [one["key"] for one in named["objects"]] == ["f/01 Cat", "f/11 Cat"]
        ann = Browser(web)
        await ann.sign_in(ANN)
        status, answer = await ann.api("GET", "search", bucket="box")
        assert (status, answer["action"]) == (403, "s3:ListBucket")
        assert (await browser.api("GET", "search", bucket="none"))[1]["code"] == "NoSuchBucket"

    run(story)


def test_a_page_can_ask_which_buttons_will_work(run):
    """Rights below one prefix are the normal case, and where consoles look broken."""

    async def story(web):
        root, eve = Browser(web), Browser(web)
        await root.sign_in()
        await root.api("POST", "iam/CreateUser", {"UserName": "eve"})
        allowed = [
            {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::box/eve/*"},
            {
                "Effect": "Allow",
                "Action": "s3:ListBucket",
                "Resource": "arn:aws:s3:::box",
                "Condition": {"StringLike": {"s3:prefix": "eve/*"}},
            },
        ]
        policy = json.dumps({"Version": "2012-10-17", "Statement": allowed})
        own = {"UserName": "eve", "PolicyName": "own", "PolicyDocument": policy}
        await root.api("POST", "iam/PutUserPolicy", own)
        key = (await root.api("POST", "iam/CreateAccessKey", {"UserName": "eve"}))[1]["AccessKey"]
        await eve.sign_in({"access_key": key["AccessKeyId"], "secret_key": key["SecretAccessKey"]})
        questions = [
            {"action": "s3:PutObject", "bucket": "box", "key": "eve/a"},
            {"action": "s3:PutObject", "bucket": "box", "key": "a"},
            {"action": "s3:DeleteObject", "bucket": "box", "key": "eve/a"},
            {"action": "s3:PutObject", "bucket": "none", "key": "eve/a"},
        ]
        answers = (await eve.api("POST", "may", {"questions": questions}))[1]["answers"]
        assert answers == [True, False, False, False]
        assert (await eve.api("GET", "search", bucket="box", prefix="eve/a"))[0] == 200
        assert (await eve.api("GET", "search", bucket="box", prefix="bob/"))[0] == 403

    run(story)


def test_the_type_declarations_of_the_console_are_current(run):
    async def story(web):
        _, document = await signed(web, "GET", "openapi.json")
        assert DECLARATIONS.read_text("utf-8") == declarations(document), "run `make docs`"

    run(story)


def test_the_description_names_every_operation_with_its_parameters(run):
    """It is made from the code, so that it cannot be wrong; clients are made from it."""

    async def story(web):
        status, document = await signed(web, "GET", "openapi.json")
        assert (status, document["openapi"]) == (200, "3.1.0")
        search = document["paths"]["/search"]["get"]
        assert {one["name"]: one["required"] for one in search["parameters"]} == {
            "bucket": True,
            "prefix": False,
            "contains": False,
            "order": False,
            "limit": False,
            "after": False,
        }
        paths = document["paths"]
        assert paths["/iam/CreateUser"]["post"]["summary"] == "The AWS action CreateUser."
        assert paths["/iam/CreateAccount"]["post"]["summary"].startswith("Create an account")
        text = json.dumps(document)
        names = {part.partition('"')[0] for part in text.split("#/components/schemas/")[1:]}
        assert names <= set(document["components"]["schemas"])

    run(story)


def test_temporary_credentials_have_their_limits_here_too(run):
    """A job that may only read must not make itself a user through another door."""

    async def story(web):
        reads = {"Effect": "Allow", "Action": ["s3:Get*", "s3:List*"], "Resource": "*"}
        limit = json.dumps({"Version": "2012-10-17", "Statement": reads})
        job = Session(web, await Iam(web, service="sts").do("AssumeRole", Policy=limit))
        assert (await job.ask("GET", "/_/api/v1/buckets")).status == 200
        refused = await job.ask("POST", "/_/api/v1/iam/ListUsers")
        assert (refused.status, json.loads(refused.body)["code"]) == (403, "AccessDenied")

    run(story)
