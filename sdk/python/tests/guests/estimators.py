"""Prints results of scikit-learn and SciPy. estimators.out is its output on x86-64 Linux, with the recipes' versions."""

import numpy as np
from scipy import fft, ndimage, optimize, sparse, spatial, stats
from sklearn import cluster, datasets, ensemble, linear_model, model_selection, pipeline, preprocessing, svm
from sklearn.feature_extraction import text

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
print(round(stats.qmc.discrepancy(ranks[:50_000, None] / 60_000, method="WD"), 6))
image = np.arange(1e6).reshape(1000, 1000)
for mode in ("nearest", "grid-constant", "reflect"):
    print(ndimage.map_coordinates(image, [[3e5, -1e10], [5, 5]], order=1, mode=mode))
print(ndimage.shift(image[:2, :2], 3e9, mode="nearest").round(6).tolist())
print(ndimage.find_objects(np.array([1, 2**40]), 1))

# The last centre stays empty, so it is reassigned.
centres = np.vstack([x[::50], np.full(4, 1e3)])
print(round(cluster.MiniBatchKMeans(4, init=centres, random_state=0).fit(sparse.csr_array(x)).inertia_, 3))
print(text.TfidfTransformer().fit(sparse.csr_array(([1.0, 2, 3], (ranks[[0, 1, 1]], ranks[[0, 0, 1]])))).idf_.round(6))
# The intermediate results do not fit the type.
print(ndimage.sobel(np.array([[0, 90, 250, 30] * 8] * 2, np.uint8))[0, :4])
print(ndimage.laplace(np.array([[0, 4, 0], [10, 5, 10], [0, 4, 0]], np.uint8)).tolist())
print(ndimage.grey_erosion(np.arange(50, 59, dtype=np.uint8).reshape(3, 3), structure=np.full((3, 3), 5)).tolist())
# This is the size of a node in a pickle.
print(spatial.cKDTree([[0]]).__getstate__()[0].size)
