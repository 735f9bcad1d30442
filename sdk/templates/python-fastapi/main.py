"""A FastAPI application. Its interactive documentation is at /docs."""

import faasm
from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

app = FastAPI(title="{{name}}")


class Item(BaseModel):
    name: str
    price: float


@app.get("/")
async def greet(name: str = "world") -> dict[str, str]:
    return {"message": f"Hello, {name}!"}


@app.put("/items/{item_id}")
async def save_item(item_id: int, item: Item) -> Item:
    # Every request starts from the same snapshot, so lasting data belongs in the state, not in globals.
    faasm.state.set(f"items/{item_id}", item.model_dump_json().encode())
    return item


@app.get("/items/{item_id}")
async def read_item(item_id: int) -> Item:
    saved = faasm.state.get(f"items/{item_id}", None)
    if saved is None:
        raise HTTPException(status_code=404, detail="Item not found")
    return Item.model_validate_json(saved)
