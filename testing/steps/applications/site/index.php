<?php
// PHP keeps its sessions in files, so all copies know them.
session_save_path(__DIR__);
session_start();
if (isset($_POST["name"])) {
    $_SESSION["name"] = $_POST["name"];
} elseif (!isset($_SESSION["name"])) {
    header("Location: /login");
} else {
    usleep((int) ($_GET["seconds"] * 1e6));
    echo $_SESSION["name"];
}
