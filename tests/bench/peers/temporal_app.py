"""The workflow of `bench entities` for Temporal. A step is an activity: a local one would not be stored by itself."""

from datetime import timedelta

from temporalio import activity, workflow


@activity.defn
async def one() -> int:
    return 1


@workflow.defn(sandboxed=False)  # the sandbox would import this file again for each run
class Steps:
    @workflow.run
    async def run(self, count: int) -> int:
        total = 0
        for _ in range(count):
            total += await workflow.execute_activity(one, start_to_close_timeout=timedelta(minutes=2))
        return total
