"""A Socket.IO server, which has its sessions in memory, and a crowd of clients.

python3 rooms.py serve HOST:PORT
python3 rooms.py visit HOST:PORT CLIENTS
"""
import asyncio
import sys

import aiohttp
import socketio
from aiohttp import web


def serve(addr):
    server, app = socketio.AsyncServer(async_mode="aiohttp"), web.Application()
    server.attach(app)
    server.on("where", lambda _: addr)
    host, port = addr.split(":")
    web.run_app(app, host=host, port=int(port))


async def chat(addr, upgrades, all_connected):
    """Returns the servers that have replied. Each request has a new connection, so it can reach another POP."""
    jar = aiohttp.CookieJar(unsafe=True)  # the site has an address and no name
    async with aiohttp.ClientSession(cookie_jar=jar, connector=aiohttp.TCPConnector(force_close=True)) as session:
        client = socketio.AsyncClient(reconnection=False, http_session=session, request_timeout=60)
        await client.connect("http://" + addr, transports=None if upgrades else ["polling"], wait_timeout=60)
        await all_connected.wait()
        servers = {await client.call("where") for _ in range(3)}
        if upgrades and client.transport() != "websocket":
            sys.exit("the upgrade to a WebSocket has failed")
        return servers


async def visit(addr, clients):
    all_connected = asyncio.Barrier(clients)
    sessions = await asyncio.gather(*[chat(addr, i % 2, all_connected) for i in range(clients)])
    print(f"{len(sessions)} sessions at {len(set.union(*sessions))} servers", flush=True)


if sys.argv[1] == "serve":
    serve(sys.argv[2])
else:
    asyncio.run(visit(sys.argv[2], int(sys.argv[3])))
