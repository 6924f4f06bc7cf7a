"""Rules for pages of other origins over a real registry (s3 rule 6.5)."""

import pytest

from objstore.model.buckets.cors import CorsConfiguration, CorsRule
from objstore.model.errors import CorsForbidden
from objstore.model.names import BucketName
from objstore.s3.configurations.cors import CORS
from objstore.s3.cors import Question
from objstore.s3.inputs import PreflightInput
from objstore.service.buckets.cors import CorsService
from objstore.service.configurations.operations import ConfigurationService

PAGE = "https://a.example"
RULES = CorsConfiguration((CorsRule((PAGE,), ("PUT",)),))


def test_rules_come_and_go(run):
    """What was set is what browsers are told at once; a removal is no error where nothing is (6.1.1)."""

    async def story(world):
        await world.bucket()
        bucket, service = await world.registry.find("box"), CorsService(world.registry)
        configurations = ConfigurationService(world.registry, world.control, world.ids)
        question = PreflightInput(bucket.name, Question(PAGE, "PUT"))
        await configurations.write(bucket, CORS, RULES, world.clock.now())
        assert await configurations.read(await world.registry.find("box"), CORS) == RULES
        assert (await service.preflight_request(world.call(), question)).origin == PAGE
        for _ in range(2):
            await configurations.write(bucket, CORS, None, world.clock.now())
        with pytest.raises(CorsForbidden, match="not enabled"):
            await service.preflight_request(world.call(), question)

    run(story)


@pytest.mark.parametrize(("is_object", "kind"), [(True, "OBJECT"), (False, "BUCKET")])
def test_a_refused_question_names_what_it_was_about(run, is_object, kind):
    """The document says method and kind of resource, and nothing about what exists in the bucket (6.5.2)."""

    async def story(world):
        await world.bucket()
        service, call = CorsService(world.registry), world.call(await world.registry.find("box"))
        await ConfigurationService(world.registry, world.control, world.ids).write(
            call.bucket, CORS, RULES, world.clock.now()
        )
        for name, text, resource in (("box", "not allowed", kind), ("none", "not found", "BUCKET")):
            asked = PreflightInput(BucketName(name), Question(PAGE, "GET"), is_object)
            with pytest.raises(CorsForbidden, match=text) as caught:
                await service.preflight_request(call, asked)
            assert caught.value.detail == {"method": "GET", "resource_type": resource}

    run(story)
