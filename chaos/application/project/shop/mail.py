from shop.background import background, report


@background(secrets=["MAIL_KEY"], retries=3)
def send_welcome(key, *inputs):
    return report(key, inputs)


@background(secrets=["MAIL_KEY"], retries=5, priority=3)
def send_receipt(key, *inputs):
    return report(key, inputs)


@background(secrets=["MAIL_KEY"], delay="2s")
def send_reminder(key, *inputs):
    return report(key, inputs)


@background(secrets=["MAIL_KEY"], retries=1, priority=0)
def send_newsletter(key, *inputs):
    return report(key, inputs)


@background(secrets=["MAIL_KEY"], priority=9)
def send_password(key, *inputs):
    return report(key, inputs)


@background(secrets=["MAIL_KEY"], rate={"surveys": "20/s"})
def send_survey(key, *inputs):
    return report(key, inputs, work_s=0.05)
