"""How rules for pages of other origins are shown (s3 rule 6.5.1)."""

from objstore.model.buckets.cors import CorsConfiguration, CorsRule


def test_what_was_not_set_is_not_shown(encode):
    """Terraform sees a change in an element that it did not write; zero seconds are seconds."""
    least = CorsRule(("<*",), ("GET",))
    whole = CorsRule(("*",), ("GET", "PUT"), ("a",), ("b",), 0, "one")
    output = CorsConfiguration((least, whole))
    body = encode("GetBucketCors", output).body.decode()
    first, second = body.split("<CORSRule>")[1:]
    assert (
        first == "<AllowedOrigin>&lt;*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
    )
    assert second.startswith("<ID>one</ID>")
    assert "<MaxAgeSeconds>0</MaxAgeSeconds>" in second
