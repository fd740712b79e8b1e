"""Buys two teapots through a client that openapi-python-client has generated. Argument: the gateway's URL."""

import sys
import time

from shop_client import Client
from shop_client.api.cart import cart_add, cart_discard, cart_items
from shop_client.api.order import order_get_status, order_pay, order_place
from shop_client.api.payment import payment_top_up
from shop_client.api.stock import list_stock_keys, stock_count, stock_restock
from shop_client.api.wallet import wallet_balance
from shop_client.models import (
    CartAddArguments,
    OrderPlaceArguments,
    PaymentTopUpArguments,
    StockRestockArguments,
)

client = Client(sys.argv[1], raise_on_unexpected_status=True)
ada, teapot, order = "python/Ada Ñ", "python/teapot", "python/order-1"


def until(read, expected):
    deadline = time.monotonic() + 30
    while (value := read()) != expected:
        assert time.monotonic() < deadline, f"expected {expected}, got {value}"
        time.sleep(0.02)


stock_restock.sync(teapot, client=client, body=StockRestockArguments(count=5, price_cents=2400))
for _ in range(2):
    payment_top_up.sync(ada, client=client, body=PaymentTopUpArguments(cents=6000), idempotency_key="card-1")
until(lambda: wallet_balance.sync(ada, client=client), 6000)

added = cart_add.sync_detailed(ada, client=client, body=CartAddArguments(product=teapot, count=2))
items = cart_items.sync(ada, client=client, lockstep_session=added.headers["Lockstep-Session"])
order_place.sync(order, client=client, body=OrderPlaceArguments.from_dict({"owner": ada, "items": items.to_dict()}))
until(lambda: order_get_status.sync(order, client=client), "held")
order_pay.sync(order, client=client)
until(lambda: order_get_status.sync(order, client=client), "paid")
until(lambda: stock_count.sync(teapot, client=client).sold, 2)
cart_discard.sync(ada, client=client)

again = order_pay.sync(order, client=client)
print("wallet", wallet_balance.sync(ada, client=client))
print("products", list_stock_keys.sync(client=client, prefix="python/").keys)
print("paying again", again.status, again.code, again.data, again.took_effect)
