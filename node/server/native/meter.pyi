from shoal.node.server.monitoring.meter import Meter as Meter
