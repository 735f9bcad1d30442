"""Trains a logistic regression model by parallel stochastic gradient descent over shared state.

usage: python sgd.py

The training data and the weights are state values. Each task uses its rows of the data as an array without copying
them, and regularly adds what it has learned to the shared weights. It needs `faasm setup --lang python --with numpy`,
but the driver does not need numpy.
"""

import faasm

ROWS, FEATURES = 48_000, 100
TASKS, EPOCHS = 6, 4
BATCH_ROWS, BATCHES_PER_EXCHANGE, LEARNING_RATE = 50, 40, 0.1
# A row has the features and then the label, as float32.
ROW_BYTES = 4 * (FEATURES + 1)
DATA, WEIGHTS = "python-sgd/data", "python-sgd/weights"


@faasm.function
def generate() -> None:
    """Stores random rows, labelled by a hidden linear model with noise, and weights of zero."""
    import numpy as np  # type: ignore[import-not-found]

    rng = np.random.default_rng(1)
    features = rng.normal(size=(ROWS, FEATURES))
    labels = features @ rng.normal(size=FEATURES) + rng.normal(size=ROWS) > 0
    faasm.state.set(DATA, np.column_stack([features, labels]).astype(np.float32))
    faasm.state.set(WEIGHTS, np.zeros(FEATURES, np.float32))


@faasm.function(policy="spread")
def train(part: int) -> tuple[float, float]:
    """Makes one pass over a part of the rows. Returns the loss and the accuracy, measured before each step."""
    import numpy as np

    length = ROWS // TASKS * ROW_BYTES
    rows = faasm.state.buffer(DATA, offset=part * length, length=length).array(np.float32, (-1, FEATURES + 1))
    # A pull would discard what another task on this node is about to push, so it happens only under the lock.
    shared = faasm.state.buffer(WEIGHTS, pull=False)

    def exchange(change: "np.ndarray") -> "np.ndarray":
        with faasm.lock(WEIGHTS):
            shared.pull()
            current = shared.array(np.float32)
            current += change
            shared.push()
            return current.copy()

    weights = exchange(np.zeros(FEATURES, np.float32))
    change = np.zeros_like(weights)
    loss = correct = 0.0
    batches = np.split(rows, len(rows) // BATCH_ROWS)
    for step, batch in enumerate(batches, start=1):
        features, labels = batch[:, :-1], batch[:, -1]
        scores = features @ (weights + change)
        loss += float((np.logaddexp(0, scores) - labels * scores).sum())
        correct += int(((scores > 0) == labels).sum())
        change -= LEARNING_RATE / BATCH_ROWS * (1 / (1 + np.exp(-scores)) - labels) @ features
        if step % BATCHES_PER_EXCHANGE == 0 or step == len(batches):
            weights = exchange(change)
            change[:] = 0
    return loss / len(rows), correct / len(rows)


def fit() -> float:
    """Trains the model, prints the progress, and returns the accuracy in the last epoch."""
    generate.remote().result()
    for epoch in range(1, EPOCHS + 1):
        losses, accuracies = zip(*train.map(range(TASKS)), strict=True)
        accuracy = sum(accuracies) / TASKS
        print(f"epoch {epoch}: loss {sum(losses) / TASKS:.3f}, accuracy {accuracy:.1%}")
    faasm.state.delete(DATA)
    return accuracy


if __name__ == "__main__":
    faasm.init()
    fit()
