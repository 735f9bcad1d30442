"""What appears on the driver's streams.

`output` forwards what a task prints, and `console` what an actor prints. `progress` draws the bar of a map.
"""
