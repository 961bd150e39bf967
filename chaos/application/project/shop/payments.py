from shop.background import background, in_steps, report


@background(secrets=["PAYMENT_KEY"], priority=5)
def verify_card(key, *inputs):
    return report(key, inputs)


@background(secrets=["PAYMENT_KEY"], retries=3)
def charge_card(key, *inputs):
    return in_steps(key, inputs, "authorize", "capture")


@background(secrets=["PAYMENT_KEY"], retries=3, concurrency=1)
def refund_card(key, *inputs):
    return in_steps(key, inputs, "look up", "refund")


@background(secrets=["PAYMENT_KEY"], retry_on=[ConnectionError])
def store_card(key, *inputs):
    return report(key, inputs)


@background(secrets=["PAYMENT_KEY"], delay="1s")
def renew_card(key, *inputs):
    return report(key, inputs)


@background(secrets=["PAYMENT_KEY"], timeout="5m")
def block_card(key, *inputs):
    return report(key, inputs, work_s=0.05)
