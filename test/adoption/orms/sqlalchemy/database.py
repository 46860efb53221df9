import os

from sqlalchemy import create_engine, make_url

url = make_url(os.environ["DATABASE_URL"])
driver = "mysql+pymysql" if url.drivername == "mysql" else "postgresql+psycopg"
engine = create_engine(url.set(drivername=driver))
