"""Values of series for the dashboard, and a way to post them."""

import json


def values(node, topic, series, raws):
    lines = [
        json.dumps({"id": f"{topic}/{series}{n}", "raw": raw, "attributes": {"series": series}})
        for n, raw in enumerate(raws)
    ]
    answer = node.ask("POST", "/v1/records", "\n".join(lines), content_type="application/x-ndjson")
    assert answer.body.count(b'"status":201') == len(raws)


NUMBERS = {
    " 79%\n": (79, "%"),
    "Use%\n 79%\n": (79, "%"),
    "7.9 °C": (7.9, "°C"),
    "\ufeff+45.0°C\r\n": (45, "°C"),
    "temp=48.3'C": (48.3, "'C"),
    "\u22127,9\u00a0°C": (-7.9, "°C"),
    "0,125 kWh": (0.125, "kWh"),
    "1,5G": (1.5, "G"),
    "1,234.5 W": (1234.5, "W"),
    "1.234,5 €": (1234.5, "€"),
    "1\u202f234,567": (1234.567, ""),
    "1'234": (1234, ""),
    "1,234,567": (1234567, ""),
    "93.1 Mbit/s": (93.1, "Mbit/s"),
    "12 µg/m³": (12, "µg/m³"),
    "1.5e-3 A": (0.0015, "A"),
    "1.234": (1.234, ""),
}
TEXTS = [
    "1,234",
    "1,234 W",
    "12 min left",
    "12:30",
    "2026-12-27",
    "1.2.3",
    "10.100.100.100",
    "3/4",
    "5!",
    "v2",
    "ERROR\n5",
]
