"""Why a node does not serve: its probe, its handover and the diagnosis."""
