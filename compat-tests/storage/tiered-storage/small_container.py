"""A node under a memory limit. The limit is only shown to it, in a /sys/fs/cgroup of its own."""

import tiering
import wire
from asking import produce
from nodes import Tiered

LIMIT = 64 << 20
SHOW_LIMIT = f"""
mount -t tmpfs limits /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory &&
echo {LIMIT} | tee memory.max memory/memory.limit_in_bytes && cd - && exec "$@"
"""


def cache_takes_a_quarter_of_the_limit() -> None:
    cluster, batch, count = Tiered(), wire.batch(["x" * (LIMIT // 256)]), 128
    cluster[1].wrapper = ["unshare", "--mount", "sh", "-c", SHOW_LIMIT, "sh"]
    with cluster:
        cluster.create_topic("t", configs={**tiering.TIERED, "internal.segment.bytes": 16 * len(batch)})
        for _ in range(count + 1):
            produce(cluster, "t", batch)
        tiering.wait_until_remote_only(cluster, "t", count)
        cached = []
        for offset in range(0, count, 3):
            tiering.fetch_records(cluster, "t", offset)
            cached.append(cluster.metric("remotecache_bytes"))
        assert 0 < max(cached) <= LIMIT // 4, cached


TESTS = [cache_takes_a_quarter_of_the_limit]
