"""Tells Schemathesis two limits that no JSON Schema expresses. A refusal is right only if the request exceeds one."""

import re

import schemathesis
from schemathesis.core.failures import AcceptedNegativeData
from schemathesis.openapi.checks import RejectedPositiveData


@schemathesis.hook
def filter_failure(_context, failure, case, response):
    if not isinstance(failure, (AcceptedNegativeData, RejectedPositiveData)):
        return True
    return not (refuses_long_head(response) or refuses_inexact_integer(case, response))


def refuses_long_head(response):
    request = response.request
    return response.status_code == 431 and len(request.url) + len(str(request.headers)) > 16 * 1024


def refuses_inexact_integer(case, response):
    integers = re.findall(r"(?<![\d.])\d{16,300}(?![\d.e])", repr([case.body, case.query]))
    return "cannot hold exactly" in response.text and any(
        float(digits) != int(digits) and digits[:39] in response.text for digits in integers
    )
