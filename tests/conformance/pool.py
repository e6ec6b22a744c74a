"""A pool that replaces a connection only when it is closed, as most pools do.

Each round prints, for each connection, the port of the server that took its write, or the error.
"""

import sys
import time

import psycopg

DATABASE = f"host=127.0.0.1 port={sys.argv[1]} user=postgres password=test connect_timeout=5"
pool = [None] * 12


def write(index):
    try:
        if pool[index] is None or pool[index].closed:
            pool[index] = psycopg.connect(DATABASE, autocommit=True)
        return str(pool[index].execute("insert into rows values (1) returning inet_server_port()").fetchone()[0])
    except psycopg.Error as error:
        return type(error).__name__


while True:
    print(" ".join(write(index) for index in range(len(pool))), flush=True)
    time.sleep(0.5)
