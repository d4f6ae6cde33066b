"""Optuna: eight threads run the trials of one study."""

import optuna

from script import URL, print_version

TRIALS = 80


def objective(trial: optuna.Trial) -> float:
    loss = (trial.suggest_float("x", -10, 10) - 2) ** 2 + trial.suggest_int("y", 0, 3)
    trial.report(loss, step=0)
    trial.set_user_attr("loss", loss)
    return loss


print_version(optuna.__version__)
optuna.logging.set_verbosity(optuna.logging.WARNING)
storage = URL.replace("postgresql:", "postgresql+psycopg:")
optuna.create_study(storage=storage, study_name="study").optimize(objective, TRIALS, n_jobs=8)

study = optuna.load_study(storage=storage, study_name="study")
assert sorted(trial.number for trial in study.trials) == list(range(TRIALS))
assert all(trial.state == optuna.trial.TrialState.COMPLETE for trial in study.trials)
assert study.best_value == min(trial.user_attrs["loss"] for trial in study.trials)
