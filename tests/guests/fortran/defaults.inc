type(cell) included(n:upper)
