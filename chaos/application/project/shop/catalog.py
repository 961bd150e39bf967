from shop.background import background, report


@background(timeout="10m")
def import_feed(key, *inputs):
    return report(key, inputs, work_s=0.3)


@background()
def update_price(key, *inputs):
    return report(key, inputs)


@background(retries=2)
def index_product(key, *inputs):
    return report(key, inputs)


@background(priority=0)
def resize_image(key, *inputs):
    return report(key, inputs, work_s=0.1)


@background(rate={"warehouse": "50/s"})
def check_stock(key, *inputs):
    return report(key, inputs)


@background(priority=5)
def purge_cache(key, *inputs):
    return report(key, inputs)
