import os
from urllib.parse import urlsplit

import pymysql  # type: ignore[import-untyped]

pymysql.install_as_MySQLdb()  # Django's usual driver has no wheel

url = urlsplit(os.environ["DATABASE_URL"])
engine = "mysql" if url.scheme == "mysql" else "postgresql"

INSTALLED_APPS = ["shop"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends." + engine,
        "HOST": url.hostname,
        "PORT": url.port,
        "USER": url.username,
        "PASSWORD": url.password or "",
        "NAME": url.path[1:],
    }
}
