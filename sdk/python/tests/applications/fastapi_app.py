"""A FastAPI application that runs both as a function and under uvicorn."""

import datetime
from collections.abc import Iterator
from typing import Annotated

from fastapi import Depends, FastAPI, Query
from pydantic import BaseModel, Field, field_validator

app = FastAPI()


class Order(BaseModel):
    code: str = Field(pattern=r"^\p{Lu}\w+$")
    quantity: int = Field(gt=0, le=2**40)
    due: datetime.datetime
    parts: list["Order"] = []

    @field_validator("code")
    @classmethod
    def reject_reserved(cls, code: str) -> str:
        if code == "None":
            raise ValueError("this code is reserved")
        return code


def limit(value: Annotated[int, Query(alias="limit", ge=1)] = 10) -> Iterator[int]:
    yield value


@app.post("/orders", status_code=201)
async def create(order: Order) -> Order:
    return order


@app.get("/orders/{number}")
def read(number: int, most: Annotated[int, Depends(limit)]) -> list[int]:
    return [number, most]
