"""The good and the broken releases. An edit of the shop is a text in shop.py, and what takes its place."""

import dataclasses

PRODUCTS = ["oak-chair", "red-lamp", "tall-shelf", "soft-rug", "steel-desk"]

# The requests of visitors. A second word is a cookie.
VISITS = {
    "shop": [
        *["/", "/about", "/account", "/account user=ann", "/?ref=mail", "/robots.txt", "POST", "POST"],
        *(f"/p/{name}" for name in PRODUCTS),
        *(f"/api/products/{name}" for name in PRODUCTS[:3]),
    ],
    "datasette": ["/", "/shop", "/shop/product", "/shop/product/1", "/shop/product.json", "/shop/product?_sort=price"],
    "pypiserver": ["/", "/simple/", "/simple/demo/", "/packages/", "/packages/demo-1.0.tar.gz", "/demo/json"],
}

VERSIONS = {
    "datasette": ["0.64.5", "0.64.6", "0.64.7", "0.64.8", "0.65", "0.65.1", "0.65.2"],
    "pypiserver": ["2.1.1", "2.2.0", "2.3.0", "2.3.1", "2.3.2", "2.4.0", "2.4.1"],
}


@dataclasses.dataclass
class Edit:
    what: str
    old: str
    new: str
    migration: str = ""
    in_place: bool = False
    # It is broken only for this request, which wardkeep cannot make by itself.
    only_for: str = ""


# Each builds on those before it.
GOOD = [
    Edit("a new footer", "Acme Ltd", "Acme Group"),
    Edit("a typo on one page", "furnitur.", "furniture."),
    Edit("a menu on all pages", 'f"<h1>', '"<nav>Shop</nav>", "<hr>", f"<h1>'),
    Edit("a new script", "'ready'", "'ready';"),
    Edit("a new style sheet", "black", "navy"),
    Edit("a new JSON field", '"tax"', '"currency": "EUR", "tax"'),
    Edit("a new route that nobody calls yet", 'path == "/about"', 'path in ("/about", "/jobs")'),
    Edit("a new route that crawlers have asked for", '"/jobs"', '"/jobs", "/robots.txt"'),
    Edit(
        "a migration that adds a column",
        "FROM product",
        "FROM product WHERE stock",
        "ALTER TABLE product ADD stock DEFAULT 1",
    ),
    Edit(
        "a migration that adds an index", "WHERE stock", "WHERE stock > 0", "CREATE INDEX by_stock ON product (stock)"
    ),
    Edit("a fix of a page that failed", "1 / 0", '"None today"'),
    Edit("a fix of a value in JSON", '"tax": 19', '"tax": 20'),
    Edit("a new security header", '"Cache-Control"', '"X-Frame-Options": "DENY", "Cache-Control"'),
    Edit("JSON in another layout", "json.dumps(value)", "json.dumps(value, indent=2, sort_keys=True)"),
    Edit("a refactoring", "name, price FROM", "product.name, price FROM"),
    Edit("new text behind the login", "No orders", "You have no orders"),
    Edit("new text, in place", "Acme Group", "Acme SE", in_place=True),
    Edit("a new script, in place", "'ready';", "'ready';;", in_place=True),
]

START = "    folder, _, name ="
BROKEN = [
    Edit("exits at its start", "import time", "import tiem"),
    Edit("has a migration that fails", "Acme Ltd", "Acme", "ALTER TABLE produkt ADD stock"),
    Edit("lacks its migration", "FROM product", "FROM product WHERE stock"),
    Edit("answers 500 to everything", START, f"    1 / 0\n{START}"),
    Edit("answers 500 on one page", '"We sell furnitur."', "1 / 0"),
    Edit("answers 500 to a tenth", START, f"    1 / secrets.randbelow(10)\n{START}"),
    Edit("hangs on one page", '"We sell furnitur."', "time.sleep(600)"),
    Edit("takes 0.2 s on one page", '"We sell furnitur."', 'time.sleep(0.2) or "We sell furnitur."'),
    Edit("leaks 1 MB for each request", START, f"    globals().setdefault('kept', []).append(b'x' * 10**6)\n{START}"),
    Edit("has lost a route", '"/about"', '"/abuot"'),
    Edit("has empty pages", '"\\n".join(lines)', '"<html><body></body></html>"'),
    Edit("has lost its script", "path in ASSETS", "path in ASSETS and '.css' in path"),
    Edit("no longer names its style sheet", 'rel="stylesheet"', 'rel="stylshet"'),
    Edit("has lost a JSON field", '"price": ', '"cost": '),
    Edit("needs no login", "if has_login", "if True", only_for="/account"),
    Edit("answers 500 behind the login", '"No orders"', "1 / 0", only_for="/account user=ann"),
    Edit("answers 500 to each write", "reply(201", "reply(500", only_for="POST"),
    Edit("has a migration that breaks both releases", "Acme Ltd", "Acme Ltd", "ALTER TABLE product DROP price"),
]
