"""Flask sends assets, and files behind a login: python3 downloads.py HOST:PORT DIRECTORY"""
import sys

import flask

app = flask.Flask(__name__, static_folder=sys.argv[2], static_url_path="/static")
app.config["SEND_FILE_MAX_AGE_DEFAULT"] = 3600


@app.route("/<header>/<file>")
def download(header, file):
    user = flask.request.headers.get(header, "")[-2:]
    if not user:
        return "log in", 401
    return flask.send_from_directory(sys.argv[2], user if file == "own" else "shared")


app.run(*sys.argv[1].split(":"))
