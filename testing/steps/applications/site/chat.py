"""Socket.IO knows a client only in the process that has accepted it."""

import socketio

server = socketio.AsyncServer(async_mode="asgi")
app = socketio.ASGIApp(server)


@server.event
async def say(_, text):
    await server.sleep(0.3)
    return text
