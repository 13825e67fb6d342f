"""Partners that keep uploading through a load balancer."""

import random
import threading

from company import SENDERS
from history import random_text
from machines import eventually


class Traffic:
    """Uploads files for each partner without retrying. At its end, every one must have been delivered, whole and once."""

    # A slow upload takes five seconds, so that one is running when a node is drained.
    RATES = ("10M", "10M", "20K")

    def __init__(self, company, nodes):
        self.company = company
        self.nodes = nodes
        self.sent = {partner: {} for partner in SENDERS}
        self.failures = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.send, args=[partner], daemon=True) for partner in SENDERS]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def send(self, partner):
        while not self.stopping.wait(0.5):
            name = f"{random_text(16)}.csv"
            content = random_text()
            try:
                node = next(node for node in random.sample(self.nodes, len(self.nodes)) if node.is_ready())
                self.company.upload(node, partner, name, content, "--limit-rate", random.choice(self.RATES))
                self.sent[partner][name] = content
            except Exception as error:
                self.failures.append(f"{partner}: {error!r}")

    def await_deliveries(self):
        """Waits until a further file of each partner has been uploaded and delivered."""
        for partner, known in {partner: set(sent) for partner, sent in self.sent.items()}.items():
            eventually(f"a delivery of {partner}", lambda partner=partner, known=known: self.company.received(partner).keys() - known)

    def __exit__(self, error, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if error:
            return

        assert not self.failures, self.failures
        eventually("every file to be delivered once", self.check_received)
        print(f"{sum(map(len, self.sent.values()))} uploads, none failed, and each was delivered once")

    def check_received(self):
        for partner, sent in self.sent.items():
            received = self.company.received(partner)
            assert received == sent, f"{partner}: {sorted(name for name, _ in received.items() ^ sent.items())}"
        return True
