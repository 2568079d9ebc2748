"""python3 chat.py HOST:PORT. A WebSocket server that greets with the protocol of the client, and then echoes."""
import asyncio
import sys

import websockets


async def echo(socket):
    await socket.send(socket.request_headers["X-Forwarded-Proto"])
    async for message in socket:
        if message == "bye":
            await socket.close(4001, "see you")
        else:
            await socket.send(message)


async def main():
    async with websockets.serve(echo, *sys.argv[1].split(":"), max_size=None):
        await asyncio.Future()


asyncio.run(main())
