"""An Ansible callback that kills the playbook after each task that changed something, once for each task.

INTERRUPT_RECORD names the file that lists those tasks, and INTERRUPT_AFTER is a pattern for their modules.
"""

import os
import re
import signal
from pathlib import Path

from ansible.plugins.callback import CallbackBase


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = "interrupt"

    task = None
    has_changed = False

    def v2_runner_on_ok(self, result):
        self.has_changed |= result.is_changed() and not self.task.check_mode

    def v2_playbook_on_task_start(self, task, is_conditional):
        """The previous task has ended on all hosts, and this one has no worker yet."""
        record = Path(os.environ["INTERRUPT_RECORD"])
        if self.has_changed and re.search(os.environ["INTERRUPT_AFTER"], self.task.action):
            done = record.read_text().splitlines()
            if self.task.name not in done:
                record.write_text("\n".join([*done, self.task.name]))
                os.kill(os.getpid(), signal.SIGKILL)
        self.task = task
        self.has_changed = False
