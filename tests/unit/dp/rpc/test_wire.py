"""Fields as protobuf's own runtime reads and writes them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from dp.rpc.wire import Fields, field, fixed64, integer, text


@given(st.text(max_size=200), st.integers(0, (1 << 32) - 1), st.integers(0, (1 << 64) - 1))
def test_both_directions(name: str, count: int, time_ns: int) -> None:
    span = Span(name=name, dropped_links_count=count, end_time_unix_nano=time_ns, events=[{"name": name}] * 2)
    ours = text(5, name) + integer(14, count) + fixed64(8, time_ns) + field(11, text(2, name)) * 2
    assert Span.FromString(ours) == span
    span.flags = count
    read = Fields(span.SerializeToString())
    assert [read.text(5), *(Fields(each).text(2) for each in read.all(11))] == [name] * 3


@pytest.mark.parametrize("whole", [text(1, "name"), integer(1, 300), fixed64(1, 1)])
def test_a_truncated_message_is_refused(whole: bytes) -> None:
    with pytest.raises(ValueError, match="truncated"):
        Fields(whole[:-1])
