"""One report waits for many calls, and chains wait behind delayed calls."""

from chaos.application.trial import Trial


def happen(trial: Trial) -> None:
    calls = [trial.call("reports.count_sales") for _ in range(trial.size(short=4, full=300))]
    calls.append(trial.call("reports.close_day", *calls))
    for _ in range(trial.size(short=1, full=150)):
        calls.append(trial.call("catalog.import_feed", delay=trial.size(short=1, full=60)))
        calls.append(trial.call("catalog.update_price", calls[-1]))
        calls.append(trial.call("catalog.index_product", calls[-1]))
    trial.submit(calls)
    trial.maybe_kill()
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the chord and the chains")
