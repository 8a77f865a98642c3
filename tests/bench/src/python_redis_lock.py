"""Times the hand-overs of python-redis-lock, as load.rs does for `Work::InTurn`. Each task is a thread."""

import json
import os
import sys
import threading
import time

import redis
import redis_lock


class Holder:
    """The last holder of a lock."""

    def __init__(self):
        self.changed = threading.Condition()
        self.task = None
        self.released = None


def take_turns(task, lock, holder, hold_for, hand_overs):
    while True:
        lock.acquire()
        if holder.released is not None:
            hand_overs.append(time.perf_counter_ns() - holder.released)
        with holder.changed:
            holder.task = task
            holder.changed.notify_all()
        time.sleep(hold_for)
        holder.released = time.perf_counter_ns()
        lock.release()
        with holder.changed:
            holder.changed.wait_for(lambda: holder.task != task)


def seconds(duration):
    return duration["secs"] + duration["nanos"] / 1e9


def end(outcome):
    print(json.dumps(outcome), flush=True)
    os._exit(0)


def main():
    load = json.load(sys.stdin)
    threading.excepthook = lambda failure: end({"Err": repr(failure.exc_value)})
    holders = [Holder() for _ in range(load["names"])]
    hand_overs = []
    for task in range(load["tasks"]):
        name = task * load["names"] // load["tasks"]
        lock = redis_lock.Lock(redis.Redis.from_url(load["url"]), f"{load['id']} {name}", expire=30)
        arguments = (task, lock, holders[name], seconds(load["work"]["InTurn"]), hand_overs)
        threading.Thread(target=take_turns, args=arguments, daemon=True).start()
    time.sleep(0.2)
    hand_overs.clear()
    time.sleep(seconds(load["window"]))
    durations = [{"secs": ns // 10**9, "nanos": ns % 10**9} for ns in hand_overs[:]]
    end({"Ok": {"window": load["window"], "hand_overs": durations}})


main()
