"""The error responses on which Kong's Terraform provider depends."""

import pytest
from aiohttp.test_utils import make_mocked_request

from cp.api.requests.failures import to_response
from cp.api.requests.kinds import expect_kind
from cp.http_errors import Problem, not_found


@pytest.mark.parametrize(
    ("accept", "content_type"),
    [
        ([], "application/json"),
        (["*/*"], "application/json"),
        (["application/json"], "application/json"),
        (["application/json", "Application/Problem+JSON"], "application/problem+json"),
        (["application/json;q=1, application/problem+json;q=0"], "application/problem+json"),
    ],
)
def test_errors_use_the_problem_json_content_type_only_if_the_accept_header_lists_it(
    accept: list[str], content_type: str
) -> None:
    headers = [("Accept", value) for value in accept]
    request = make_mocked_request("GET", "/meshes/shop", headers=headers)
    response = to_response(not_found("Could not retrieve a resource"), request)
    assert (response.status, response.content_type) == (404, content_type)


def test_a_request_for_an_access_audit_points_to_the_audit_log() -> None:
    with pytest.raises(Problem) as raised:
        expect_kind("accessaudits", "global", "/accessaudits/all")
    assert raised.value.status == 404
    assert "raftmesh docs security/roles" in raised.value.detail
