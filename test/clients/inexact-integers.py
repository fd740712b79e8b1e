"""Tells Schemathesis a rule that the schema of any JSON value cannot express: an inexact integer is refused."""

import re

import schemathesis
from schemathesis.openapi.checks import RejectedPositiveData


@schemathesis.hook
def filter_failure(_context, failure, case, response):
    if not isinstance(failure, RejectedPositiveData) or "cannot hold exactly" not in response.text:
        return True
    integers = re.findall(r"(?<![\d.])\d{16,300}(?![\d.e])", repr([case.body, case.query]))
    return not any(float(digits) != int(digits) and digits[:39] in response.text for digits in integers)
