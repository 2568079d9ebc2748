"""A WSGI app whose requests each take a whole worker: gunicorn workers:application"""
import os
import time

VIDEO = bytes(8 << 20)


def application(env, start):
    received = len(env["wsgi.input"].read())
    page = b"%d" % received
    if env["PATH_INFO"] == "/count":
        os.write(1, f"{env['REQUEST_METHOD']} {env['HTTP_X_REQUEST_ID']}\n".encode())
        time.sleep(0.02)
    elif env["PATH_INFO"] == "/work":
        time.sleep(0.2)
    elif env["PATH_INFO"] == "/video":
        page = VIDEO
    start("200 OK", [("Content-Length", str(len(page)))])
    return [page]


os.write(1, b"RELOADED now\n")
