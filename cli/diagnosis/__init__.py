"""Explains a survey in plain words. Only settings.py does I/O.

Start with rules.py, which lists the rules. Each takes the survey and yields a finding.py for each problem.
subjects.py selects what concerns one node, slot or key.
"""
