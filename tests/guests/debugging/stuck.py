"""Computes for half a second, and then sleeps in two threads."""
import sys
import threading
import time


class Solver:
    def größe(self):
        end = time.process_time() + 0.5
        while time.process_time() < end:
            sum(range(2000))  # sum

    def wait(self):
        print("waiting", flush=True)
        time.sleep(1000)  # wait


def background():
    time.sleep(1000)  # background


Solver().größe()
if "hang" in sys.argv:
    threading.Thread(target=background).start()
    Solver().wait()  # module
