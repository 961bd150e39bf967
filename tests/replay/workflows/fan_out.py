"""Parts of a text are counted by child workflows, after `parallelizework` in Restate's examples."""

from outside import ENV, request, step

from titan.sdk import current, task


def split(text):
    request("split")
    return text.split()


@task(retries=2, retry_backoff=0.01, env=ENV)
def count(word):
    step("fetch", request, "fetch", word)
    step("store", request, "store", word)
    return len(word)


if __name__ == "__main__":
    children = [count.submit(word) for word in step("split", split, "tea milk tea")]
    total = sum(child.result() for child in children)
    step("publish", request, "publish", total)
    current().set_output(total)
