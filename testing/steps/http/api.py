"""A FastAPI service."""

import asyncio
import contextlib
import time

from fastapi import FastAPI, Request, WebSocket, WebSocketDisconnect
from fastapi.responses import StreamingResponse

app = FastAPI()


@app.get("/items/{number}")
async def item(number: int):
    return {"number": number, "at": time.time()}


@app.post("/count")
async def count(request: Request):
    return sum([len(chunk) async for chunk in request.stream()])


@app.get("/zeros")
async def zeros(mib: int):
    return StreamingResponse(bytes(1 << 20) for _ in range(mib))


@app.get("/events")
async def events():
    async def ticks():
        while True:
            yield f"data: {time.time()}\n\n"
            await asyncio.sleep(0.1)

    return StreamingResponse(ticks(), media_type="text/event-stream")


@app.websocket("/chat")
async def chat(socket: WebSocket):
    await socket.accept()
    with contextlib.suppress(WebSocketDisconnect):
        while True:
            await socket.send_text((await socket.receive_text()).upper())
