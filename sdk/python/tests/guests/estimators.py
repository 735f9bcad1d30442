"""Prints results of scikit-learn and SciPy, which must equal those on Linux."""

import numpy as np
from scipy import fft, optimize, sparse, spatial, stats
from sklearn import cluster, datasets, ensemble, linear_model, model_selection, pipeline, preprocessing, svm

x, y = datasets.load_iris(return_X_y=True)
for estimator in (
    pipeline.make_pipeline(preprocessing.StandardScaler(), linear_model.LogisticRegression()),
    ensemble.RandomForestClassifier(20, random_state=0, n_jobs=2),
    ensemble.HistGradientBoostingClassifier(max_iter=10),
    svm.SVC(),
):
    print(model_selection.cross_val_score(estimator, x, y).round(4))
forest, depths = ensemble.RandomForestRegressor(5, random_state=0), {"max_depth": stats.randint(1, 9)}
search = model_selection.RandomizedSearchCV(forest, depths, n_iter=3, random_state=0)
print(search.fit(*datasets.load_diabetes(return_X_y=True)).best_params_, round(search.best_score_, 6))
print(np.bincount(cluster.KMeans(3, random_state=0).fit_predict(x)))

print(optimize.minimize(optimize.rosen, [0, 0]).x.round(3), optimize.linprog([-1, -2], [[1, 1]], [4]).fun)
print(abs(fft.rfft(x[:, 0])[:3]).round(6), round(stats.kendalltau(x[:, 0], x[:, 2]).statistic, 9))
# These results need more than 32 bits.
tree, ranks = spatial.KDTree(np.arange(70_000.0)[:, None]), np.arange(100_000)
print(tree.count_neighbors(tree, 1e6), (sparse.csr_array(ranks[None]) @ ranks)[0])
print(round(stats.kendalltau(ranks, -ranks).statistic, 9))
