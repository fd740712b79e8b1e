"""Sends each case of cases.json through the generated types, and prints the results. Argument: the gateway's URL."""

import json
import sys
from datetime import datetime
from importlib import import_module

from echo_client import Client, models

client = Client(sys.argv[1], raise_on_unexpected_status=True)
QUERY_TYPES = {"date": datetime.fromisoformat, "choice": models.EchoChoiceValue}


def call(operation, **arguments):
    result = import_module(f"echo_client.api.echo.{operation}").sync("a", client=client, **arguments)
    print(json.dumps(result, default=lambda model: model.to_dict()))


with open("cases.json", encoding="utf-8") as file:
    for case in json.load(file):
        kind, query = case["kind"], case["query"]
        call(f"echo_{kind}_post", body=getattr(models, f"Echo{kind.title()}Arguments").from_dict(case["body"]))
        if kind in QUERY_TYPES:
            query["value"] = QUERY_TYPES[kind](query["value"])
        call(f"echo_{kind}", **query)
