"""Flask sends assets, and files behind a login: python3 downloads.py HOST:PORT DIRECTORY"""
import sys

import flask

app = flask.Flask(__name__, static_folder=sys.argv[2], static_url_path="/static")
app.get_send_file_max_age = lambda name: 3600 if flask.request.endpoint == "static" else None  # as in the manual


@app.route("/<header>/<file>")
def download(header, file):
    user = flask.request.headers.get(header, "")[-2:]
    if not user:
        return "log in", 401
    return flask.send_from_directory(sys.argv[2], user if file == "own" else "shared", max_age=3600)


app.run(*sys.argv[1].split(":"))
