from shop.background import background, in_steps, report


@background(retries=3)
def place_order(key, *inputs):
    return in_steps(key, inputs, "reserve", "charge", "confirm")


@background(retries=2)
def ship_order(key, *inputs):
    return in_steps(key, inputs, "pack", "label")


@background()
def return_order(key, *inputs):
    return in_steps(key, inputs, "receive", "restock")


@background(retries=5, retry_backoff="2s")
def track_parcel(key, *inputs):
    return report(key, inputs)


@background(delay="3s")
def expire_cart(key, *inputs):
    return report(key, inputs)


@background(priority=7)
def score_fraud(key, *inputs):
    return report(key, inputs, work_s=0.1)
