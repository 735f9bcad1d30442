// Fills an in-memory SQLite database, then indexes, updates, joins and aggregates it.
#include <sqlite3.h>

#include "../kernel.h"

static const char QUERIES[] =
    "CREATE INDEX by_customer ON orders(customer);"
    "UPDATE orders SET amount = amount + 7 WHERE customer % 3 = 0;"
    "SELECT customer, count(*), sum(amount) FROM orders GROUP BY customer ORDER BY customer;"
    "SELECT count(*), sum(b.amount) FROM orders a JOIN orders b ON b.id = a.amount;"
    "SELECT count(*) FROM orders WHERE note LIKE '%a%7%';"
    "SELECT id, note FROM orders ORDER BY note, id;"
    "DELETE FROM orders WHERE amount % 2 = 0;"
    "SELECT count(DISTINCT amount) FROM orders;";

static sqlite3 *database;
static uint64_t checksum;

static void check(int status, int expected) {
    if (status != expected) require(0, sqlite3_errmsg(database));
}

static int add_row(void *context, int columns, char **values, char **names) {
    (void)context, (void)names;
    for (int i = 0; i < columns; i++)
        for (const char *c = values[i]; c && *c; c++) checksum = mix(checksum, *c);
    return 0;
}

static void execute(const char *sql) { check(sqlite3_exec(database, sql, add_row, NULL, NULL), SQLITE_OK); }

int main(int argc, char **argv) {
    int rows = repetitions(argc, argv, 150000);
    start_timer();
    check(sqlite3_open(":memory:", &database), SQLITE_OK);
    execute("CREATE TABLE orders(id INTEGER PRIMARY KEY, customer INTEGER, amount INTEGER, note TEXT); BEGIN");
    sqlite3_stmt *insert;
    const char *sql = "INSERT INTO orders VALUES(NULL, ?, ?, printf('note %x', ?))";
    check(sqlite3_prepare_v2(database, sql, -1, &insert, NULL), SQLITE_OK);
    for (int row = 0; row < rows; row++) {
        check(sqlite3_bind_int(insert, 1, random_u32() % 5000), SQLITE_OK);
        check(sqlite3_bind_int(insert, 2, random_u32() % rows), SQLITE_OK);
        check(sqlite3_bind_int64(insert, 3, random_u32()), SQLITE_OK);
        check(sqlite3_step(insert), SQLITE_DONE);
        check(sqlite3_reset(insert), SQLITE_OK);
    }
    check(sqlite3_finalize(insert), SQLITE_OK);
    execute("COMMIT");
    execute(QUERIES);
    check(sqlite3_close(database), SQLITE_OK);
    return report(checksum);
}
