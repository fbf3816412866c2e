"""How nodes find each other, stay in contact and detect failures.

Start with links.py, then gossip.py and failure_detection.py. hostnames.py and probes.py find nodes whose
addresses have changed, and pong_times.py saves pings in large clusters.
"""
