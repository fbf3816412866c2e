"""Undoes the signal settings that a process has inherited from the program that started it."""

import signal

from shoal.support.systems import CAN_RUN_NODES


def reset_inherited_signals() -> None:
    """Unblock all signals, and stop ignoring SIGCHLD. Call it in the main thread, before any other starts.

    Both settings outlast fork and exec. A parent that uses `sigwait` has blocked signals, so SIGTERM would
    not stop this process, and SIGCHLD would not wake it. With SIGCHLD ignored, the system discards the exit
    status of each child, and `subprocess` reports every failure as a success.

    Other ignored signals stay so, because that is how nohup and a shell's background jobs work.
    """
    if CAN_RUN_NODES:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
