"""The members of the rooms of docs/guides/rooms.md.

Each line of the input is "STEP ROOMS POP...". Each room then gets a new member at each of these POPs, and the newest
one speaks. All members at these POPs must hear it, also those of earlier lines.
"""
import asyncio
import collections
import sys

import socketio

members = collections.defaultdict(list)  # by room: the POP, what the member has heard, and its client


async def meet(room, pops, text):
    for pop in pops:
        client, heard = socketio.AsyncClient(reconnection=False, request_timeout=60), asyncio.Queue()
        client.on("say", heard.put_nowait)
        await client.connect(f"http://{pop}?room={room}", wait_timeout=60)
        members[room].append((pop, heard, client))
    await client.emit("say", text)
    for pop, heard, _ in members[room]:
        if pop in pops:
            try:
                assert await asyncio.wait_for(heard.get(), 20) == text
            except TimeoutError:
                raise RuntimeError(f"room {room} has split: a member at {pop} has not heard {text}") from None


async def main():
    while line := await asyncio.to_thread(sys.stdin.readline):
        step, count, *pops = line.split()
        rooms = ["lobby"] + [f"room-{i}" for i in range(1, int(count))]
        results = await asyncio.gather(*[meet(room, pops, step) for room in rooms], return_exceptions=True)
        print(step, "ended:", [r for r in results if r] or "all have heard it", flush=True)


asyncio.run(main())
