"""How nodes find each other and stay in contact. Start with links.py, then gossip.py.

hostnames.py and probes.py find nodes whose addresses have changed. With vacancies.py and newcomer.py, an
empty node takes the place of a lost one.
"""
