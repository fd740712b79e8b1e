"""Buys two teapots through a client that openapi-python-client has generated. Argument: the gateway's URL."""

import sys
import time

from shop_client import Client
from shop_client.api.cart import cart_add, cart_discard, cart_items
from shop_client.api.order import order_checkout, order_confirm, order_get_status
from shop_client.api.payment import payment_top_up
from shop_client.api.stock import list_stock_keys, stock_count, stock_restock
from shop_client.api.wallet import wallet_balance
from shop_client.api.workflow_runs import get_run
from shop_client.models import (
    CartAddArguments,
    OrderCheckoutArguments,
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
    payment_top_up.sync(ada, client=client, body=PaymentTopUpArguments(cents=3000), idempotency_key="card-1")
until(lambda: wallet_balance.sync(ada, client=client), 3000)

added = cart_add.sync_detailed(ada, client=client, body=CartAddArguments(product=teapot, count=2))
items = cart_items.sync(ada, client=client, lockstep_session=added.headers["Lockstep-Session"])
arguments = OrderCheckoutArguments.from_dict({"owner": ada, "items": items.to_dict()})
started = order_checkout.sync_detailed(order, client=client, body=arguments)
until(lambda: order_get_status.sync(order, client=client), "held")
order_confirm.sync(order, client=client)
ended = get_run.sync(started.parsed.id, client=client, prefer="wait=30")
until(lambda: stock_count.sync(teapot, client=client).sold, 2)
cart_discard.sync(ada, client=client)

again = order_confirm.sync(order, client=client)
print("checkout", int(started.status_code), ended.state, ended.result.wallet_cents, ended.result.card_cents)
print("wallet", wallet_balance.sync(ada, client=client))
print("products", list_stock_keys.sync(client=client, prefix="python/").keys)
print("confirming again", again.status, again.code, again.data, again.took_effect)
