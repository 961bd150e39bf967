from shop.background import background, report


@background()
def count_sales(key, *inputs):
    return report(key, inputs, work_s=0.05)


@background(concurrency=1)
def close_day(key, *inputs):
    return report(key, inputs)


@background(priority=0)
def rank_products(key, *inputs):
    return report(key, inputs, work_s=0.2)


@background(timeout="1h")
def export_taxes(key, *inputs):
    return report(key, inputs, work_s=0.5)


@background(concurrency=2)
def forecast_demand(key, *inputs):
    return report(key, inputs, work_s=1.0)


@background()
def record_visit(key, *inputs):
    return report(key, inputs)
