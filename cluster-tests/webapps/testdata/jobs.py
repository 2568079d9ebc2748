"""A WSGI app whose jobs work until the file in their body exists: gunicorn jobs:application"""
import os
import time


def application(env, start):
    if file := env["wsgi.input"].read():
        os.write(1, b"JOB " + file + b"\n")
        while not os.path.exists(file):
            time.sleep(0.05)
    start("200 OK", [("Content-Length", "0")])
    return []
