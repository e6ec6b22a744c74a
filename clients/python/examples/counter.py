"""A distributed counter. Run several copies and kill the cell's leader: no number is drawn twice."""

import asyncio

import bramah


async def main() -> None:
    async with bramah.aio.connect() as client:
        visits = client.counter("/examples/visits")
        numbers = await asyncio.gather(*(visits.increment() for _ in range(1000)))
        print(f"drew {len(set(numbers))} different numbers; the counter is at {await visits.get()}")


if __name__ == "__main__":
    asyncio.run(main())
