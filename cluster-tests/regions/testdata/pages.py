"""The same pages for two servers: gunicorn pages:wsgi, or uvicorn pages:asgi. Only /large has no length."""


def page(path, body):
    """Returns the headers of the response, and the parts of its body."""
    if path == "/large":
        return [], [b"0123456789abcdef" * 1024] * 16
    text = body if path == "/echo" else b"hello"
    return [("Content-Length", str(len(text)))], [text]


def wsgi(env, start):
    headers, parts = page(env["PATH_INFO"], env["wsgi.input"].read())
    start("200 OK", headers)
    return parts


async def asgi(scope, receive, send):
    body, message = b"", {"more_body": True}
    while message.get("more_body"):
        message = await receive()
        body += message.get("body", b"")
    headers, parts = page(scope["path"], body)
    await send({"type": "http.response.start", "status": 200, "headers": [(k.encode(), v.encode()) for k, v in headers]})
    for part in parts:
        await send({"type": "http.response.body", "body": part, "more_body": True})
    await send({"type": "http.response.body"})
