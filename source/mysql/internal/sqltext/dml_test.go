package sqltext

import "testing"

func TestInsertTarget(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"INSERT INTO outbox VALUES (1)":                                                    "shop.outbox",
		"insert\n\tinto\r\n outbox (id) select 1":                                          "shop.outbox",
		"INSERT outbox SET id = 1":                                                         "shop.outbox",
		"REPLACE INTO `outbox` VALUES (1)":                                                 "shop.outbox",
		"INSERT LOW_PRIORITY IGNORE INTO other.`out``box` VALUES (1)":                      "other.out`box",
		"INSERT INTO `a.b` . `c` VALUES (1)":                                               "a.b.c",
		"/* hello */ INSERT /* INTO x */ INTO outbox VALUES (1)":                           "shop.outbox",
		"--\r\n-- hello\r\nINSERT INTO outbox VALUES (1)":                                  "shop.outbox",
		"-- hello\nINSERT INTO outbox VALUES (1)":                                          "shop.outbox",
		"# hello\n INSERT INTO outbox VALUES (1)":                                          "shop.outbox",
		"/*!50001 INSERT */ INTO outbox VALUES (1)":                                        "shop.outbox",
		"/*M!100301 INSERT INTO outbox VALUES (1) */":                                      "shop.outbox",
		"INSERT INTO outbox(id) VALUES (1)":                                                "shop.outbox",
		"SET STATEMENT max_statement_time=1 FOR INSERT INTO outbox VALUES":                 "shop.outbox",
		"ANALYZE FORMAT=JSON INSERT INTO outbox VALUES (1)":                                "shop.outbox",
		"LOAD DATA LOCAL INFILE 'into table x' REPLACE INTO TABLE `outbox` FIELDS":         "shop.outbox",
		"LOAD XML INFILE 'x' INTO TABLE other.outbox":                                      "other.outbox",
		"CREATE TABLE outbox AS SELECT 1 AS id":                                            "shop.outbox",
		"CREATE OR REPLACE TEMPORARY TABLE IF NOT EXISTS o.outbox (id INT) SELECT 1":       "o.outbox",
		"INSERT INTO 注文 VALUES (1)":                                                        "shop.注文",
		"CREATE TABLE outbox (id INT COMMENT 'SELECT', `SELECT` INT)":                      "",
		"CREATE TRIGGER t AFTER INSERT ON orders FOR EACH ROW INSERT INTO outbox SELECT 1": "",
		"CREATE PROCEDURE p() INSERT INTO outbox VALUES (1)":                               "",
		"UPDATE outbox SET payload = REPLACE(payload, 'a', 'b')":                           "",
		"DELETE FROM outbox":                                                               "",
		"GRANT INSERT ON outbox TO x":                                                      "",
		"":                                                                                 "",
		"INSERT":                                                                           "shop.",
		"LOAD INDEX INTO CACHE outbox":                                                     "",
	} {
		into, ok := InsertTarget(text, "shop")
		if got := into.Schema + "." + into.Name; ok != (want != "") || ok && got != want {
			t.Errorf("%s: %q (%t), want %q", text, got, ok, want)
		}
	}
}

// The target is reported only if it is unambiguous.
func TestDMLTarget(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]TableName{
		"UPDATE orders SET x = 1": {"shop", "orders"}, "update low_priority ignore `a`.`b` AS c SET x = 1": {"a", "b"},
		"DELETE QUICK FROM orders WHERE x = 1": {"shop", "orders"}, "INSERT INTO a.b VALUES (1)": {"a", "b"},
		"UPDATE a, b SET x = 1": {}, "DELETE a FROM a JOIN b": {}, "DELETE FROM a USING b": {}, "WITH c AS (SELECT 1) UPDATE a SET x = 1": {}, "UPDATE": {},
	} {
		got, ok := DMLTarget(text, "shop")
		if ok != (want != TableName{}) || ok && got != want {
			t.Errorf("%s: %v, %t", text, got, ok)
		}
	}
}

func FuzzStatement(f *testing.F) {
	f.Add("INSERT /* */ INTO `a`.'b")
	f.Add("SET STATEMENT x=1 FOR LOAD DATA INTO TABLE")
	f.Add("/*!50000 CREATE OR REPLACE TABLE x SELECT */ --")
	f.Fuzz(func(t *testing.T, text string) {
		InsertTarget(text, "shop") // must terminate without panicking
		DMLTarget(text, "shop")
		ParseDDL(text, "shop", false)
	})
}
